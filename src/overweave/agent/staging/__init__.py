"""What a one-off container needs to run from the user's files, beside a release that stays as it is."""
