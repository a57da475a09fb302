"""Tests events and queries with the PyPI package serfio. One client sends an event and a query. A second client streams
both and responds to the query. A third client then tries to respond to the same query. Prints what the clients
receive."""

import asyncio
import sys

import serfio
from serfio.errors import SerfError


async def stream_and_respond(client, responded):
    """Prints the first event and yields once. Then responds to the query and sets `responded`."""
    events = 0
    async for record in client.stream("user:deploy,query:load"):
        if record["Event"] == "query":
            print("streamed:", record["Event"], record["Name"], record["Payload"])
            await client.respond(record["ID"], b"so\xff")
            responded.set()
            return
        events += 1
        if events == 1:
            print("streamed:", record["Event"], record["Name"], record["Payload"])
            yield


async def respond_again(client, stream_started, responded):
    """Responds to the query after the other client has responded. Returns the error, if there is one."""
    async for record in client.stream("query:load,user:ready"):
        if record["Event"] == "user":
            stream_started.set()
            continue
        await responded.wait()
        try:
            await client.respond(record["ID"], b"too late")
        except SerfError as error:
            return error
        return None


async def main():
    address = {"host": sys.argv[1], "port": int(sys.argv[2])}
    async with (
        serfio.Serf(**address) as sender,
        serfio.Serf(**address) as responder,
        serfio.Serf(**address) as second_responder,
    ):
        stream_started, responded = asyncio.Event(), asyncio.Event()
        second_response = asyncio.ensure_future(respond_again(second_responder, stream_started, responded))
        while not stream_started.is_set():
            await sender.event("ready", b"")
            await asyncio.sleep(0.1)
        streamed = stream_and_respond(responder, responded)
        first_event = asyncio.ensure_future(anext(streamed))
        while not first_event.done():
            # Repeat the event, because the client receives only events that are sent after its stream has started.
            await sender.event("deploy", b"abc\xff")
            await asyncio.wait([first_event], timeout=0.1)
        await first_event
        first_response = asyncio.ensure_future(anext(streamed, None))
        responses = [response async for response in sender.query("load", b"now?", timeout=2 * 10**9)]
        await first_response
        refused = await second_response
        # On a busy host, the response may arrive after the timeout.
        assert responses, "no response within the timeout"
        # The response and the error arrive at the same time, so print them in a fixed order.
        for response in responses:
            print("responded:", response["From"], response["Payload"])
        if refused:
            print("refused:", refused)
        # The payload is larger than the limit of 512 bytes, so the agent returns an error.
        try:
            await sender.event("large", b"x" * 600)
        except SerfError as error:
            print("refused:", error)


# The timeout ends the script if serfio hangs: when several of its tasks read at the same time, one task sometimes
# overwrites the input of another, and both wait forever.
asyncio.run(asyncio.wait_for(main(), 10))
