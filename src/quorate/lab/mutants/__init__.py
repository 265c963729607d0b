"""quorate's code with one rule removed; the checks must catch each such mutant."""
