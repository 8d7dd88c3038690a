"""The Fabric tasks, one module for each subject."""
