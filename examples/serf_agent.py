"""Run a Serf agent, which HashiCorp's `serf` command can control. `-join=HOST` joins a cluster.

    python serf_agent.py -node=web1 -bind=127.0.0.1:7946 -tag role=web &
    until serf members; do sleep 1; done

`-help` lists the flags, which are the same as Serf's. The installed equivalent is `shoal agent`.
"""

import sys

from shoal.serf.process import main

if __name__ == "__main__":
    sys.exit(main(program="serf_agent.py"))
