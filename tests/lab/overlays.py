"""Shell commands that find the network namespaces of a host's overlays, without the product's help.

Docker 29.10 has them at netns/overlay/0-ID, and earlier engines at netns/N-ID, cut to 12 characters.
"""

from __future__ import annotations


def list_overlay_namespaces(network: str = "") -> str:
    """Return a command that prints the paths, the oldest first, and fails if there is none.

    ``network`` is a network's ID, or a command substitution that gives it. Without it, all overlays count.
    """
    start = f'$(echo "{network}" | cut -c -8)' if network else ""
    # Not the folder's files: an engine deletes that of an unmounted namespace up to a minute later.
    found = f'grep -oE "/run/docker/netns/(overlay/)?[0-9]+-{start}[0-9a-z]*" /proc/1/mounts'
    return f'( {found} | uniq | grep . || ! echo "no namespace of an overlay is mounted" >&2 )'


def enter_overlay(network: str = "") -> str:
    """Return the start of a command that runs in an overlay's newest namespace, and fails if it has none."""
    return f'nsenter --net="$( {list_overlay_namespaces(network)} | tail -n 1)"'


def loop_over_overlays(body: str) -> str:
    """Return a command that runs ``body`` with each namespace in $space. It ends the shell with an error if
    there is none."""
    return f"spaces=$( {list_overlay_namespaces()} ) || exit; for space in $spaces; do {body}; done"


def read_network_id(name: str) -> str:
    """Return a command substitution that gives a network's ID, or a word that matches no namespace."""
    return f"$(docker network inspect -f '{{{{.Id}}}}' {name} | grep . || echo missing)"
