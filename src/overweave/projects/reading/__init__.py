"""Reads a project's files into a `Bundle`."""
