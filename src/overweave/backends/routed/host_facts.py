"""The routed backend's parts of a host's facts. Every run imports this, so keep its imports few."""

from .facts import flannel, routed

QUESTIONS = (routed.question, flannel.question)
