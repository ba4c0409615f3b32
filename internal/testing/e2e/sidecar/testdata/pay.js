// The second hop. It passes on X-Request-Id.
const http = require("node:http");

const variant = process.argv[2];

http.createServer(async (request, response) => {
  await request.toArray();
  const headers = { "x-request-id": request.headers["x-request-id"] };
  const ledger = await fetch(process.env.LEDGER_URL, { method: "POST", body: "order", headers });
  response.statusCode = ledger.status;
  response.end(`pay=${variant} ${await ledger.text()}`);
}).listen(process.env.PORT, "127.0.0.1");
