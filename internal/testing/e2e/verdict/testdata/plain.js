// A site with one plain fault, which the file DIRECTORY/VARIANT.fault names. It logs each request of a user.
const fs = require("node:fs");
const [directory, variant] = process.argv.slice(2);
const log = fs.openSync(`${directory}/requests.log`, "a");
let stalledUntil;

function fault() {
  const file = `${directory}/${variant}.fault`;
  return fs.existsSync(file) ? fs.readFileSync(file, "utf8") : "";
}

class DatabaseError extends Error {
  name = "DatabaseError";
}

function query() {
  console.error(new DatabaseError("deadlock"));
  return 500;
}

function statusOf(request) {
  switch (fault()) {
    case "writes":
      return request.method === "POST" ? 500 : 200;
    case "a tenth":
      return Math.random() < 0.1 ? query() : 200;
    case "stall":
      stalledUntil ??= Date.now() + 2000;
      return Date.now() < stalledUntil && Math.random() < 0.3 ? 500 : 200;
    case "hides admin":
      return request.url === "/admin" ? 404 : 200;
    case "crash":
      return request.url === "/report" ? 0 : 200;
  }
  return 200;
}

require("node:http")
  .createServer((request, response) => {
    const id = request.headers["x-message"];
    const status = id ? statusOf(request) : 200;
    if (id) fs.writeSync(log, `${id} ${variant} ${Date.now()} ${status}\n`);
    if (status === 0) process.exit(1);
    const respond = () => response.writeHead(status, { "Content-Type": "text/html" }).end("<h1>Notes</h1><p>The notes of the team.</p>");
    if (Date.now() < stalledUntil) setTimeout(respond, stalledUntil - Date.now());
    else respond();
  })
  .listen(process.env.PORT, "127.0.0.1");
