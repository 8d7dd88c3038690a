"""The state of the store's servers, and plans that change which hosts have one, or which version they run."""
