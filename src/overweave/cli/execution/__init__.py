"""What runs a task: its options, fleet and session, its progress, log and report files."""
