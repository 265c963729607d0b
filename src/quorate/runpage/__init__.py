"""Draws a simulated or recorded run as one HTML file."""
