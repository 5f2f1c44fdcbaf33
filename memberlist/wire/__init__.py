"""The messages that members send to each other, and their wire encoding."""
