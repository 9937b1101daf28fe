// Calls backends without a pause by a gRPC channel, and prints for each call its begin, its end and the answer.

const { setTimeout: pause } = require("node:timers/promises");

const grpc = require("@grpc/grpc-js");
require("@grpc/grpc-js-xds").register();

const now = () => Math.round((performance.timeOrigin + performance.now()) * 1000);
const bytes = (buffer) => buffer;

const client = new grpc.Client("xds:///orders", grpc.credentials.createInsecure());

const who = () =>
  new Promise((resolve) => {
    const options = { deadline: Date.now() + 10000 };
    client.makeUnaryRequest("/test.Backend/Who", bytes, bytes, Buffer.alloc(0), options, (error, answer) => {
      resolve(error ? `failed: ${error.message}` : answer.toString());
    });
  });

(async () => {
  for (;;) {
    const begin = now();
    const answer = await who();
    console.log(begin, now(), answer.replaceAll("\n", " "));
    await pause(2);
  }
})();
