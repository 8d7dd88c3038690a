"""Compares the networks that an inventory lists with the existing ones, and plans and applies the steps."""
