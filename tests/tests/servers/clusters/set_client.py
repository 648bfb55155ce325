"""The client program of the workload `set`, for the server that its argument names."""

import json
import signal
import sys

MEMBERS = ["db1", "db2", "db3"]
TIMEOUT_SECONDS = 4


class MySql:
    def __init__(self):
        import pymysql

        self.cursor = pymysql.connect(host="db", user="tester", autocommit=True).cursor()

    def add(self, number):
        self.cursor.execute("INSERT INTO test.numbers VALUES (%s)", [number])

    def read(self):
        self.cursor.execute("SELECT number FROM test.numbers")
        return [number for (number,) in self.cursor]


class MongoDb:
    def __init__(self):
        import pymongo

        client = pymongo.MongoClient(MEMBERS, replicaSet="test", w="majority", readConcernLevel="linearizable")
        self.numbers = client.test.numbers

    def add(self, number):
        self.numbers.insert_one({"_id": number})

    def read(self):
        return [document["_id"] for document in self.numbers.find()]


class RabbitMq:
    def __init__(self):
        import pika

        self.channel = pika.BlockingConnection(pika.ConnectionParameters("broker")).channel()
        self.channel.queue_declare("numbers", durable=True, arguments={"x-queue-type": "quorum"})
        self.channel.confirm_delivery()
        self.persistent = pika.BasicProperties(delivery_mode=2)

    def add(self, number):
        self.channel.basic_publish("", "numbers", str(number), self.persistent, mandatory=True)


def initiate():
    import pymongo

    members = [{"_id": number, "host": host} for number, host in enumerate(MEMBERS)]
    first = pymongo.MongoClient(MEMBERS[0], directConnection=True)
    first.admin.command("replSetInitiate", {"_id": "test", "members": members})


def audit():
    history = [json.loads(line) for line in sys.stdin]
    missing = {request["value"] for request in history if "ok" in request}
    channel = RabbitMq().channel
    while missing:
        _, _, body = channel.basic_get("numbers", auto_ack=True)
        if body is None:
            sys.exit(f"lost {sorted(missing)}")
        missing.discard(int(body))


def time_out(*_):
    raise RuntimeError("no reply in time")


def serve(connect):
    signal.signal(signal.SIGALRM, time_out)
    server = None
    for line in sys.stdin:
        request = json.loads(line)
        signal.alarm(TIMEOUT_SECONDS)
        try:
            server = server or connect()
            is_add = request["op"] == "add"
            reply = {"ok": server.add(request["value"]) if is_add else server.read()}
        except Exception as error:
            server = None
            reply = {"unknown": repr(error)[:200]}
        signal.alarm(0)
        print(json.dumps(reply), flush=True)


if sys.argv[1] == "initiate":
    initiate()
elif sys.argv[1] == "audit":
    audit()
else:
    serve({"mongodb": MongoDb, "mysql": MySql, "rabbitmq": RabbitMq}[sys.argv[1]])
