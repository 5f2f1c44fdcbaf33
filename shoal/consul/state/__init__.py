"""The write and query functions of the replicated state. The functions do no I/O."""
