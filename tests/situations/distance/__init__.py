"""What the distance between hosts costs: laws for round trips and bytes, and a benchmark beside the peers."""
