"""What znodes and requests cost, and the quotas that limit them."""
