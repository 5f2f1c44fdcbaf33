"""The functions that read and write Consul's replicated state. The functions do no I/O."""
