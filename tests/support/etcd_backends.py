"""Running etcd servers for `shoal.connect`."""

import subprocess
from contextlib import contextmanager


@contextmanager
def running(command):
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()
