"""The examples of docs/how-to/transactions.md."""

import os
import subprocess
import sys
from contextlib import closing

import pytest

from tests.interop.postgresql import PASSWORD, Postgres
from tests.manual import blocks

pytestmark = pytest.mark.interop

MODELS = f"""
import os, django
from django.conf import settings
from django.db import models

database = {{"NAME": "app", "USER": "app", "PASSWORD": "{PASSWORD}", "HOST": "127.0.0.1"}}
database |= {{"ENGINE": "django.db.backends.postgresql", "PORT": os.environ["PORT"]}}
settings.configure(DATABASES={{"default": database}})
django.setup()

class Order(models.Model):
    billed = models.BooleanField(null=True)

    class Meta:
        app_label, db_table = "shop", "orders"
"""

TABLES = """
import os
from sqlalchemy import create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker

Session = sessionmaker(create_engine(os.environ["URL"].replace(":", "+psycopg:", 1)))

class Base(DeclarativeBase):
    pass

class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    billed: Mapped[bool | None]
"""

DRIVER = """
import os, psycopg, shoal.sync

def attempt(function, argument):
    try:
        function(*[db, argument][-function.__code__.co_argcount :])
    except Exception as error:
        print((error.__cause__ or error).sqlstate)

with shoal.sync.connect(os.environ["URL"]) as store:
    db = psycopg.connect(os.environ["URL"], autocommit=True)
    attempt(place, 1)
    attempt(place, 1)
    with store.queue("mail").take(timeout=0) as job:
        print(job.value.decode())
    print(store.queue("mail").size())
    with store.lock("billing", ttl=60) as hold:
        attempt(bill, hold)
    attempt(place, 2)
    attempt(bill, hold)
    print(db.execute("SELECT id FROM orders WHERE billed").fetchall())
"""


@pytest.fixture(scope="module")
def server():
    with closing(Postgres(fsync="off")) as server:
        server.sql(blocks("how-to/transactions.md", "sql")[-1])
        yield server


@pytest.mark.parametrize("place", range(3), ids=["psycopg", "Django", "SQLAlchemy"])
def test_an_example_adds_jobs_and_guards_writes(server, tmp_path, place):
    with server.connect("app") as db:
        db.execute("DROP SCHEMA IF EXISTS shoal CASCADE; DROP TABLE IF EXISTS orders")
        db.execute("CREATE TABLE orders (id int UNIQUE INITIALLY DEFERRED, billed boolean)")
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "models.py").write_text(MODELS)
    (tmp_path / "shop" / "tables.py").write_text(TABLES)
    (tmp_path / "main.py").write_text(blocks("how-to/transactions.md", "python")[place] + DRIVER)
    environment = os.environ | {"URL": server.url().partition("?")[0], "PORT": str(server.port)}

    command = [sys.executable, tmp_path / "main.py"]
    printed = subprocess.check_output(command, env=environment, text=True)

    assert printed.splitlines() == ["23505", "confirm 1", "0", "SH002", "[(1,)]"]
