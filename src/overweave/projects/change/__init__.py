"""The one path of each change to a project: plan, ask, apply, undo, check."""
