'use strict';
// Evaluates the cases in cases.json with a stock OFREP provider and prints the results.
// The arguments are "node" or "web", the base URL, a token and the number of cases.

const fs = require('fs');

const [kind, baseUrl, token, count] = process.argv.slice(2);
const headers = [['Authorization', `Bearer ${token}`]];
const methods = { boolean: 'getBooleanDetails', string: 'getStringDetails', number: 'getNumberDetails', object: 'getObjectDetails' };
const cases = JSON.parse(fs.readFileSync('cases.json')).slice(0, Number(count)).entries();
const results = [];

async function node() {
  const { OpenFeature } = require('@openfeature/server-sdk');
  const { OFREPProvider } = require('@openfeature/ofrep-provider');
  await OpenFeature.setProviderAndWait(new OFREPProvider({ baseUrl, headers }));
  const client = OpenFeature.getClient();
  await Promise.all(Array.from({ length: 8 }, async () => {
    for (const [i, c] of cases) results[i] = await client[methods[typeof c.Fallback]](c.Flag, c.Fallback, c.Context);
  }));
}

// The web provider fetches all flags whenever the context changes.
async function web() {
  const { OpenFeature } = require('@openfeature/web-sdk');
  const { OFREPWebProvider } = require('@openfeature/ofrep-web-provider');
  await OpenFeature.setProviderAndWait(new OFREPWebProvider({ baseUrl, headers, cacheMode: 'disabled', timeoutMs: 600_000 }));
  const client = OpenFeature.getClient();
  for (const [i, c] of cases) {
    await OpenFeature.setContext(c.Context);
    results[i] = client[methods[typeof c.Fallback]](c.Flag, c.Fallback);
  }
}

({ node, web })[kind]().then(() => console.log(JSON.stringify(results)));
