"""The types that the agent's programs share with each other and with the tool."""
