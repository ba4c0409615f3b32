// The grpc-js equivalent of client.go, with a port in its target.
const readline = require('node:readline');
const grpc = require('@grpc/grpc-js');
require('@grpc/grpc-js-xds').register();

const client = new grpc.Client('xds:///web:8080', grpc.credentials.createInsecure());
const stringValue = (bytes) => bytes.subarray(2).toString(); // after the tag and length

function call(headers) {
  const metadata = new grpc.Metadata();
  for (const [key, value] of Object.entries(headers)) metadata.set(key, value);
  return new Promise((resolve) => {
    const options = { deadline: Date.now() + 60_000 };
    client.makeUnaryRequest('/test.Web/Name', Buffer.from, stringValue, '', metadata, options, (error, reply) => {
      if (error) console.error(error.message);
      resolve(error ? error.code : reply);
    });
  });
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const results = [];
    for (let i = 0; i < 10; i++) results.push(await call(JSON.parse(line)));
    console.log(results.join(' '));
  }
  process.exit();
}

main();
