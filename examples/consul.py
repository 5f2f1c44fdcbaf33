"""Run a Consul-compatible agent, or a command that uses the agent.

    python consul.py agent -dev &
    until python consul.py kv put greeting hello; do sleep 1; done

Most clients, scripts and configuration files written for Consul 1.10 work unchanged;
`docs/servers/consul.md` lists the differences. Without arguments, the script lists its commands.
The installed equivalent is `shoal consul`.
"""

import sys
from importlib.machinery import PathFinder
from importlib.util import module_from_spec
from pathlib import Path

from shoal.command.consul import main
from shoal.process.exit_codes import run_and_report


def load_py_consul() -> None:
    """Replace this module with py-consul, the package that `import consul` should load."""
    here = Path(__file__).resolve().parent
    spec = PathFinder.find_spec(
        __name__, [folder for folder in sys.path if Path(folder).resolve() != here]
    )
    if spec is None or spec.loader is None:
        raise ModuleNotFoundError(f"No module named {__name__!r}", name=__name__)
    sys.modules[__name__] = module_from_spec(spec)
    spec.loader.exec_module(sys.modules[__name__])


if __name__ == "__main__":
    sys.exit(run_and_report(lambda: main(sys.argv[1:], "consul.py"), "consul.py"))
elif __name__ == "consul":  # imported because this directory is on `sys.path`
    load_py_consul()
