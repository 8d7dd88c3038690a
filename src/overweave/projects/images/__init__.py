"""How each host gets the images of its services."""
