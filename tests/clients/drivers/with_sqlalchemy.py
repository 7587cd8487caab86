"""A typical workload for SQLAlchemy, over psycopg 3."""

from __future__ import annotations

from sqlalchemy import create_engine, func, inspect, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column
from work import PASSWORD, SCHEMA, TEXT, do

engine = create_engine(TEXT.strip(), connect_args={"password": PASSWORD}, pool_pre_ping=True)


class Base(DeclarativeBase):
    """The models of this program."""


class Stay(Base):
    """A stay in a hospital."""

    __tablename__ = "stays"
    __table_args__ = {"schema": SCHEMA}  # noqa: RUF012  # SQLAlchemy's own way
    id: Mapped[int] = mapped_column(primary_key=True)
    ward: Mapped[str]


def connected() -> object:
    """Connect with the documented example."""
    with engine.connect() as connection:
        return connection.scalar(select(func.current_user()))


def transaction() -> object:
    """Commit a hundred objects, and roll back another to a savepoint."""
    Base.metadata.create_all(engine)
    with Session(engine) as session, session.begin():
        session.add_all(Stay(ward=f"Pédiatrie {n}") for n in range(100))
        savepoint = session.begin_nested()
        session.add(Stay(ward="Urgences"))
        savepoint.rollback()
    with Session(engine) as session:
        return session.scalar(select(func.count()).select_from(Stay))


def streamed() -> object:
    """Read through a server-side cursor."""
    with engine.connect().execution_options(yield_per=10) as connection:
        return sum(1 for _ in connection.execute(select(Stay.id)))


def reflected() -> object:
    """List the workload's tables and the views of the public schema."""
    found = inspect(engine)
    return found.get_table_names(SCHEMA), found.get_view_names("public")


do(connected, transaction, streamed, reflected)
