"""The overlay network: deployed, validated, maintained and removed."""
