"""Who talks to whom on a network, and the policy that allows just that."""
