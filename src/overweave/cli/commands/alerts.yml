# Overweave's alert rules for Prometheus. They fit monitors that are scraped, monitors that write a textfile,
# and `overweave check --prometheus` from cron. All three say overweave_healthy; their timestamps differ.
groups:
  - name: overweave
    rules:
      - alert: OverweaveUnhealthy
        expr: overweave_healthy == 0 and overweave_round_timestamp_seconds
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The containers or their network are not healthy on {{ $labels.host }}"
          description: |-
            {{ range printf "overweave_probe_failed{instance=%q,host=%q}" $labels.instance $labels.host | query | sortByLabel "check" -}}
            {{ .Labels.check }} failed from {{ or .Labels.container .Labels.host }}{{ with or .Labels.target .Labels.target_host }} to {{ . }}{{ end }}
            {{ else -}}
            No probe failed: the monitor is starting, is stopped or hangs.
            {{ end -}}
            `overweave check` finds the cause, and `overweave watch` shows since when.

      - alert: OverweavePolicyHole
        expr: count by (job, instance) (overweave_probe_failed{check="policy.forbidden"})
        labels:
          severity: critical
        annotations:
          summary: "A connection that the network policy forbids gets through"
          description: "`overweave check` shows which one, and on which host the policy does not hold."

      - alert: OverweaveProjectFailing
        expr: overweave_project_problems{severity="error", check!~"visits.*"}
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A project has the error {{ $labels.check }} on {{ or $labels.host $labels.network }}"
          description: "`overweave check` names the service or the disk, and has the log and the next step."

      - alert: OverweaveSiteFailing
        expr: overweave_visit_ok == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.url }} lets visitors down on {{ or $labels.host $labels.target_host }}"
          description: "`overweave check` has the answer, the log of project {{ $labels.project }} and the next step."

      # The warning about a single crash ends after 15 minutes.
      - alert: OverweaveProjectDegraded
        expr: overweave_project_problems{severity="warning"}
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: "A project has the warning {{ $labels.check }} on {{ or $labels.host $labels.network }}"
          description: "`overweave check` names the sick replica, the nearly full disk or the certificate."

      # A job of another name counts for a day after it last had a monitor's metrics.
      - alert: OverweaveMonitorDown
        expr: >-
          up == 0 and on (job, instance)
          (up{job="overweave"} or last_over_time(overweave_round_timestamp_seconds[1d]))
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus can't scrape the monitor's metrics at {{ $labels.instance }}"
          description: On that host, run `systemctl status overweave-monitor`, and check its firewall.

      # A killed monitor leaves its textfile. This does not compare clocks, which may differ.
      - alert: OverweaveMonitorStale
        expr: changes(overweave_round_timestamp_seconds[3m]) == 0 and overweave_healthy == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The monitor of {{ $labels.host }} has stopped measuring"
          description: On that host, run `systemctl status overweave-monitor`.

      - alert: OverweavePortClosed
        expr: >-
          overweave_ports_closed > min_over_time(overweave_ports_closed[1h])
          and overweave_round_timestamp_seconds
        for: 2m
        labels:
          severity: info
        annotations:
          summary: "More published ports than before don't answer {{ $labels.host }}"
          description: A firewall may intend that. `overweave check` reads its rules.

      - alert: OverweaveAddressesLow
        expr: overweave_addresses_used_ratio > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A network of {{ $labels.host }} is running out of addresses"
          description: Run `overweave doctor` to see which, and how to enlarge it.

      - alert: OverweaveCheckFailed
        expr: >-
          overweave_healthy == 0 and overweave_check_timestamp_seconds
          unless ignoring (reason) overweave_check_incomplete{reason="locked"}
        labels:
          severity: critical
        annotations:
          summary: "The last `overweave check` of {{ $labels.network }} was not healthy"
          description: Run `overweave check` to see why.

      # While a deployment changes the hosts, check has no verdict.
      - alert: OverweaveCheckLockedOut
        expr: overweave_check_incomplete{reason="locked"} == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Another run keeps `overweave check` of {{ $labels.network }} from the hosts"
          description: Run `overweave check` to see who holds the lock.

      - alert: OverweaveCheckStale
        expr: time() - overweave_check_timestamp_seconds > 3600
        labels:
          severity: warning
        annotations:
          summary: "`overweave check` of {{ $labels.network }} has not run for an hour"
          description: Look at its cron job on {{ $labels.instance }}.

      - alert: OverweaveAbsent
        expr: absent(overweave_healthy)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Prometheus has no verdict of Overweave
          description: Scrape the monitors, or the node_exporter whose folder has the textfile.
