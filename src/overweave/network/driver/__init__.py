"""What all backends on Docker's overlay driver share."""
