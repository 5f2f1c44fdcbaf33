from tests.support.server_checks import forcing_readers, restored_log_level  # noqa: F401
