"""`GroupsDriver`, which runs the Raft groups of one host on asyncio.

`driver` is the public class, and `runner` performs the outputs of `Groups`. `replica` is one
group's state machine, `status` reports, and `operations` has the procedures with several steps.
`maintenance` spreads the leaders and repairs a host. Everything but the storage runs on the event
loop.
"""
