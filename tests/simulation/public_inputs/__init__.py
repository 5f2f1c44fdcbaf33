"""No simulator blames a plain state machine, whichever public inputs it gets.

Each test generates the inputs at random, within their documented preconditions. The simulators
themselves supply the inputs of a driver, such as `receive` and `persisted`.
"""
