"""Clients of engines and of HTTP, inside ssh. Errors of their libraries end here, mapped to ours."""
