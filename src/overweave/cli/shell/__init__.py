"""What finds a task from a command line: the collection, help, completion and suggestions."""
