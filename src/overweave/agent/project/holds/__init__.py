"""Looks at a service whose callers are held: before it stops, and until it answers again."""
