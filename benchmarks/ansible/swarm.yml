# What bare_swarm.sh does, with the modules of community.docker. A second run changes nothing, and pings again.
#
# Variables: busybox_image, busybox_tar, managers (how many of the first hosts).
- name: A swarm with an attachable network
  hosts: all
  gather_facts: false
  vars:
    first: "{{ groups['all'][0] }}"
    role: "{{ 'Manager' if inventory_hostname in groups['all'][:managers | int] else 'Worker' }}"
  tasks:
    - name: Create the swarm
      community.docker.docker_swarm:
        advertise_addr: "{{ ansible_host }}"
      run_once: true
      register: swarm

    - name: Join it
      community.docker.docker_swarm:
        state: join
        advertise_addr: "{{ ansible_host }}"
        join_token: "{{ swarm.swarm_facts.JoinTokens[role] }}"
        remote_addrs: ["{{ hostvars[first].ansible_host }}:2377"]
      when: inventory_hostname != first

    - name: Create the network
      community.docker.docker_network:
        name: bench
        driver: overlay
        attachable: true
        ipam_config:
          - subnet: 10.211.0.0/16
      run_once: true

    - name: Upload the image
      ansible.builtin.copy:
        src: "{{ busybox_tar }}"
        dest: /var/tmp/bench-busybox.tar
        mode: "0600"
      register: archive

    - name: Load the image
      community.docker.docker_image_load:
        path: /var/tmp/bench-busybox.tar
      when: archive is changed

    # `networks` would look the network up, and a worker has it only while a container uses it.
    - name: Run a container on each host
      community.docker.docker_container:
        name: at-{{ inventory_hostname }}
        image: "{{ busybox_image }}"
        command: [sleep, "99999999"]
        network_mode: bench
        restart_policy: always

    - name: Ping all pairs by name
      community.docker.docker_container_exec:
        container: at-{{ inventory_hostname }}
        argv: "{{ ['sh', '-c', lookup('file', '../ping_all.sh'), 'sh'] + peers }}"
      vars:
        peers: "{{ groups['all'] | difference([inventory_hostname]) | map('regex_replace', '^', 'at-') }}"
      register: pings
      changed_when: false
      failed_when: pings.rc | default(1) != 0
