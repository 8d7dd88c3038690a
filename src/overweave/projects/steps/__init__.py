"""The steps that plans of projects are made of."""
