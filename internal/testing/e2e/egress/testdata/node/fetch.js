// Reads one JSON request per line, fetches it through a proxy agent, and writes one JSON
// response per line. It reuses connections, as a service does.
const {ProxyAgent, fetch} = require("undici"), readline = require("readline"), fs = require("fs");
const ca = fs.readFileSync(process.argv[2]), agents = new Map();

function agent(uri) {
  // proxyTunnel: false sends http:// requests in absolute form.
  if (!agents.has(uri)) agents.set(uri, new ProxyAgent({uri, proxyTunnel: false, requestTls: {ca}}));
  return agents.get(uri);
}

// describe joins the messages of an error and its causes.
function describe(e) {
  const out = [];
  for (; e; e = e.cause) out.push([e.code, e.message].filter(Boolean).join(" "));
  return out.join(": ");
}

async function send({proxy, method, url, body}) {
  let r;
  try {
    r = await fetch(url, {method, body: body || undefined, dispatcher: agent(proxy)});
    return {status: r.status, proxyStatus: r.headers.get("proxy-status"), body: await r.text()};
  } catch (e) {
    return {status: r?.status, error: describe(e)};
  }
}

const lines = readline.createInterface({input: process.stdin});
lines.on("line", async line => {
  const {id, params} = JSON.parse(line);
  process.stdout.write(JSON.stringify({id, result: await send(params)}) + "\n");
});
lines.on("close", () => process.exit(0));
