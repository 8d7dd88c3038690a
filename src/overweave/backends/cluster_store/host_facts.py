"""The cluster store's part of a host's facts. Every run imports this, so keep its imports few."""

from __future__ import annotations

from dataclasses import field

from overweave.core.command import query_script
from overweave.core.frozen import frozen
from overweave.remote.facts.base.question import combine_questions, make_stdout_question

from .facts import backup_timer, credentials, service
from .facts.backup_timer import BackupUnit
from .facts.credentials import HostCredentials
from .facts.service import StoreService
from .stores import consul, etcd

_READ_FIRST_FILE_SCRIPT = 'for file; do test ! -e "$file" || { head -c 65536 "$file"; break; }; done'


@frozen
class StoreHost:
    """What a host has of a store. ``store_config`` is the text of Consul's or etcd's configuration file."""

    store_config: str = ""
    credentials: HostCredentials = field(default_factory=HostCredentials)
    backup: BackupUnit = field(default_factory=BackupUnit)
    service: StoreService = field(default_factory=StoreService)


QUESTIONS = (
    combine_questions(
        StoreHost,
        make_stdout_question(query_script(_READ_FIRST_FILE_SCRIPT, consul.CONFIG, etcd.CONFIG)),
        credentials.question,
        backup_timer.question,
        service.question,
    ),
)
