"""PostgreSQL and MariaDB from Debian's packages. Under root, they run as the users postgres and mysql."""

import os
import shutil
import signal
from pathlib import Path

from e2e.harness import Process, free_port, run


def postgres_programs():
    """Returns the directory with the programs of the newest PostgreSQL."""
    return max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=lambda path: float(path.parts[-3])).parent


class Database(Process):
    """A server in its own directory. `client` is a command that reads SQL from its standard input."""

    stop_signal = signal.SIGTERM
    client: list

    def __init__(self, testbed, user):
        self.directory, self.port = testbed.directory / user, free_port()
        self.directory.mkdir()
        options = {"cwd": self.directory}
        if os.getuid() == 0:
            shutil.chown(self.directory, user)
            options["user"] = user
        super().__init__([], testbed.directory / f"{user}.log", ready=self.accepts_queries, **options)

    def accepts_queries(self):
        return run(*self.client, input="SELECT 1;", check=False).returncode == 0

    def sql(self, text):
        run(*self.client, input=text)

    def stop(self, seconds=120):
        self.send_signal(self.stop_signal)
        return self.wait(seconds)

    def close(self):
        # A killed server leaks its shared memory.
        if self.is_running():
            self.stop()
        super().close()


class Postgres(Database):
    # On SIGTERM, PostgreSQL would wait for its clients.
    stop_signal = signal.SIGINT

    def __init__(self, testbed, settings):
        super().__init__(testbed, "postgres")
        programs = postgres_programs()
        run(programs / "initdb", "-D", "data", "-U", "admin", "--auth=trust", "--no-sync", **self.options)
        settings = settings | {
            "port": self.port,
            "listen_addresses": "127.0.0.1",
            "unix_socket_directories": self.directory,
            "shared_preload_libraries": "pg_stat_statements",
        }
        self.command = [programs / "postgres", "-D", "data", *(f"--{name}={value}" for name, value in settings.items())]
        self.client = [programs / "psql", "-q", "-h", self.directory, "-p", self.port, "-U", "admin", "postgres"]


class MariaDb(Database):
    def __init__(self, testbed, settings):
        super().__init__(testbed, "mysql")
        data, socket = f"--datadir={self.directory}/data", f"--socket={self.directory}/socket"
        root_login = "--auth-root-authentication-method=normal"
        run("mariadb-install-db", "--no-defaults", data, root_login, "--skip-test-db", **self.options)
        settings = settings | {
            "port": self.port,
            "bind-address": "127.0.0.1",
            "pid-file": self.directory / "pid",
            "performance-schema": 1,
        }
        flags = (f"--{name}={value}" for name, value in settings.items())
        self.command = ["mariadbd", "--no-defaults", data, socket, *flags]
        self.client = ["mariadb", "--no-defaults", "--comments", socket, "--user=root"]
