"""The parts from which backends build their plans for a deployment or a removal."""
