"""Decides whether a project's replicas call for the monitors. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from overweave.core.model import Fleet, Monitor

from .model import ProjectPlan


def add_optional_monitor(fleet: Fleet, projects: Sequence[ProjectPlan]) -> Fleet:
    """Return the fleet with monitors if a replica can stand in for another, unless the user has said whether
    to have any, or a service publishes one of their ports."""
    if fleet.monitor or not any(project.detours.services for project in projects):
        return fleet
    monitor = Monitor(is_optional=True)
    services = (service for project in projects for service in project.bundle.services.values())
    is_port_taken = any(
        ports.protocol == "tcp" and ports.first <= number <= ports.last
        for service in services
        for ports in service.ports
        for number in (monitor.port, monitor.peer_port)
    )
    return fleet if is_port_taken else replace(fleet, monitor=monitor)
