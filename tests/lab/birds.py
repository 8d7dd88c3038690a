"""Debian's BIRD for lab hosts, and a router with two networks behind it."""

from __future__ import annotations

import io
import re
import shlex
import shutil
import tarfile

from tests.lab import swarms
from tests.lab.policies import start_echo_server

from overweave.lab import packages
from overweave.lab.locking import locked
from overweave.lab.recipe import get_recipe
from overweave.lab.spec import cache_root
from overweave.lab.waiting import wait_for

HOSTS_AS, ROUTER_AS = 65001, 4200000000
OFFICE, OFFICE6, ELSEWHERE = "192.0.2.0/24", "2001:db8:1::/64", "198.51.100.0/24"
BRIDGE = "-o com.docker.network.bridge"
WITHOUT_NAT = (
    f"{BRIDGE}.enable_ip_masquerade=false "
    f"{BRIDGE}.gateway_mode_ipv4=nat-unprotected {BRIDGE}.gateway_mode_ipv6=nat-unprotected"
)


def ensure_apt_repository(suite, package="bird2"):
    """Return a folder with a package and its dependencies, downloaded once."""
    folder = cache_root() / f"{package}-{suite}"
    with locked(cache_root() / "bird2.lock"):
        if not folder.is_dir():
            rootfs = folder.with_name(f".{folder.name}")
            shutil.rmtree(rootfs, ignore_errors=True)
            packages.download((package,), suite, rootfs)
            packages.write_index(archives := rootfs / "var/cache/apt/archives")
            archives.rename(folder)
            shutil.rmtree(rootfs)
    return folder


def upload_folder(bed, name, folder, to):
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w") as archive:
        archive.add(folder, ".")
    unpack = f"mkdir -p {to} && tar -xC {to} --keep-directory-symlink --no-overwrite-dir"
    assert bed.lab.host(name).run(("sh", "-c", unpack), stdin=packed.getvalue()).ok


def add_apt_source(bed, name, package="bird2"):
    """Add a local apt source with a package to a host, without updating its package lists."""
    upload_folder(
        bed,
        name,
        ensure_apt_repository(get_recipe(bed.lab.host(name).engine).suite, package),
        f"/srv/{package}",
    )
    bed.do(name, f"echo 'deb [trusted=yes lang=none] file:/srv/{package} ./' >> /etc/apt/sources.list")


def install_package(bed, name, package="bird2"):
    bed.do(name, f"apt-get -qq update; DEBIAN_FRONTEND=noninteractive apt-get -qq -y install {package}")


def get_ipv6_address(bed, name):
    return f"fd64::{bed.lab.host(name).address.rpartition('.')[2]}"


def make_router(bed, router):
    """Set up a host as a BGP router. Its containers `office` and `elsewhere` stand for the site's machines,
    and hosts route to both."""
    for host in bed.hosts:
        if host.run(("test", "-d", "/etc/apt")).ok:
            add_apt_source(bed, host.name)
        bed.do(host.name, f"ip address add {get_ipv6_address(bed, host.name)}/64 dev eth0 nodad")
        routes = dict.fromkeys((OFFICE, ELSEWHERE), bed.lab.host(router).address)
        for network, via in (
            (routes | {OFFICE6: get_ipv6_address(bed, router)}).items() if host.name != router else ()
        ):
            bed.do(host.name, f"ip route add {network} via {via}")
    install_package(bed, router)
    image = bed.wanted()["images"]["archives"][bed.image]
    with open(image, "rb") as archive:
        assert bed.lab.host(router).run(("docker", "load"), stdin=archive.read()).ok
    for name, subnets in {"office": f"{OFFICE} --ipv6 --subnet {OFFICE6}", "elsewhere": ELSEWHERE}.items():
        bed.do(router, f"docker network create --subnet {subnets} {WITHOUT_NAT} {name}")
        swarms.run_idle_container(bed, router, name, f"--network {name}")
        start_echo_server(bed, router, name)
    configure_router(bed, router)


def configure_router(bed, router, password="", asn=ROUTER_AS):
    """Make all other hosts BGP neighbours of the router, and announce a route that they must not accept."""
    secret = f'password "{password}";' if password else ""
    lines = [
        "protocol device {}",
        "protocol static { ipv4; route 203.0.113.0/24 unreachable; }",
        *(f"protocol kernel {{ ipv{v} {{ export where source = RTS_BGP; }}; }}" for v in "46"),
        *(
            f"protocol bgp {host.name}_{v} {{ local as {asn}; neighbor {address} as {HOSTS_AS}; "
            f"direct; passive; error wait time 1, 1; {secret} ipv{v} {{ import all; export all; }}; }}"
            for host in bed.hosts
            if host.name != router
            for v, address in ((4, host.address), (6, get_ipv6_address(bed, host.name)))
        ),
    ]
    text = shlex.quote("\n".join(lines))
    bed.do(router, f"echo {text} > /etc/bird/bird.conf; systemctl restart bird")
    wait_for(lambda: bed.lab.host(router).run(("birdc", "show", "status")).ok, 30, "the router's BIRD")


def read_bgp_routes(bed, router):
    """Return the next hop of each BGP route in the router's kernel."""
    routes = bed.do(router, "ip route show proto bird; ip -6 route show proto bird")
    return dict(re.findall(r"^(\S+) via (\S+)", routes, re.MULTILINE))


def wait_for_bgp_routes(bed, router, wanted):
    wait_for(lambda: read_bgp_routes(bed, router) == wanted, 60, f"the routes {wanted}")
