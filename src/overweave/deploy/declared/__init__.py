"""Compares the networks that an inventory lists with the existing ones, and plans the steps between. Pure."""
