"""The Flask visit counter of compose-examples/counter, with a PostgreSQL row for each visit."""

import os
from contextlib import closing

import psycopg2
from flask import Flask, request

app = Flask(__name__)


def query(statement, *parameters):
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as connection, connection:
        cursor = connection.cursor()
        cursor.execute("CREATE TABLE IF NOT EXISTS visits (id serial PRIMARY KEY, name text)")
        cursor.execute(statement, parameters)
        return cursor.fetchall()


@app.post("/visits")
def add_visit():
    [(count,)] = query("INSERT INTO visits (name) VALUES (%s) RETURNING id", request.form["name"])
    return f"Hello! This page has been seen {count} times.\n"


@app.get("/visits")
def list_visits():
    return "".join(f"{name}\n" for (name,) in query("SELECT name FROM visits ORDER BY id"))


@app.get("/health")
def health():
    return "ok\n"
