"""Run an agent that joins a Serf cluster. HashiCorp's `serf` command can control the agent.

    python examples/serf_agent.py -node=web1 -bind=10.0.0.5 -join=10.0.0.1 -tag role=web
    serf members

`-help` lists the flags, which are the same as Serf's. The installed equivalent is `shoal agent`.
"""

import sys

from shoal.serf.process import main

if __name__ == "__main__":
    sys.exit(main(program="serf_agent.py"))
