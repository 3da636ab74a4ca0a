import os
import re
import time
from typing import Any
from uuid import uuid4

import jwt
import requests
from flask import Flask, Response, abort, jsonify, request, session

DUNLIN_URL = os.environ.get("DUNLIN_URL", "http://127.0.0.1:6001")
APP_ID, APP_KEY, APP_SECRET = os.environ["DUNLIN_APP"].split(":", 2)
# Names become parts of channel patterns, so they must not contain `*`.
NAME = "[a-z0-9]{1,20}"

# The end of each ban, in seconds since 1970. Keep this in your database.
bans: dict[str, int] = {}

app = Flask(__name__, static_folder="public", static_url_path="")
app.secret_key = os.environ.get("SESSION_SECRET") or uuid4().hex
app.config["SESSION_COOKIE_SAMESITE"] = "Lax"


def field(name: str, pattern: str) -> str:
    body = request.get_json()
    value = body.get(name) if isinstance(body, dict) else None
    if not isinstance(value, str) or not re.fullmatch(pattern, value, re.DOTALL):
        abort(400)
    return value


def current_user() -> str:
    user: str = session.get("user", "")
    if not user:
        abort(401)
    if bans.get(user, 0) > time.time():
        abort(403)
    return user


@app.get("/")
def page() -> Response:
    return app.send_static_file("index.html")


@app.post("/login")
def login() -> Response:
    session["user"] = field("name", NAME)
    url = f"{DUNLIN_URL.replace('http', 'ws', 1)}/app/{APP_KEY}/connection/websocket"
    return jsonify(user=session["user"], url=url)


@app.post("/api/token")
def token() -> Response:
    user, now = current_user(), int(time.time())
    claims = {
        "sub": user,
        "iat": now,
        "exp": now + 600,
        "subscribe": [f"private-user.{user}", "presence-room.*"],
        "client_events": ["presence-room.*"],
    }
    return jsonify(jwt.encode(claims, APP_SECRET, "HS256", headers={"kid": APP_KEY}))


def dunlin(method: str, attempts: int = 5, **parameters: Any) -> Any:
    url, headers = f"{DUNLIN_URL}/apps/{APP_ID}/api/{method}", {"X-API-Key": APP_SECRET}
    try:
        response = requests.post(url, json=parameters, headers=headers, timeout=10)
        # An answer with the status 200 can contain an error too.
        if not response.ok or "error" in response.json():
            raise requests.HTTPError(f"{method}: {response.status_code} {response.text}")
        return response.json()["result"]
    except requests.RequestException:
        if attempts == 1:
            raise
        time.sleep(1)
        return dunlin(method, attempts - 1, **parameters)


def publish(channel: str, data: object) -> Any:
    return dunlin("publish", channel=channel, data=data, idempotency_key=uuid4().hex)


# Keep these in your database.
notifications: list[dict[str, object]] = []


@app.post("/api/wave")
def wave() -> Response:
    user, to = current_user(), field("name", NAME)
    notification = {"id": time.time_ns() // 1000, "to": to, "text": f"{user} waves at you"}
    notifications.append(notification)
    return jsonify(publish(f"private-user.{to}", notification))


@app.post("/api/notifications")
def own_notifications() -> Response:
    user = current_user()
    return jsonify([each for each in notifications if each["to"] == user])


@app.post("/api/say")
def say() -> Response:
    message = {"user": current_user(), "text": field("text", ".{1,2000}")}
    return jsonify(publish("presence-room.lobby", message))


@app.post("/api/ban")
def ban() -> Response:
    if current_user() != "admin":
        abort(403)
    user = field("name", NAME)
    bans[user] = int(time.time()) + 3600
    return jsonify(dunlin("block_user", user=user, expire_at=bans[user]))
