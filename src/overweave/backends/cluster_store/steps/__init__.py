"""The steps that change a store."""
