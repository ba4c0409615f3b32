'use strict';
// Evaluates the cases in cases.json with the stock OFREP provider and writes results.json.

const fs = require('fs');
const { OpenFeature } = require('@openfeature/server-sdk');
const { OFREPProvider } = require('@openfeature/ofrep-provider');

async function main() {
  const [baseUrl, token] = process.argv.slice(2);
  await OpenFeature.setProviderAndWait(new OFREPProvider({ baseUrl, headers: [['Authorization', `Bearer ${token}`]] }));
  const client = OpenFeature.getClient();
  const methods = { boolean: 'getBooleanDetails', string: 'getStringDetails', number: 'getNumberDetails', object: 'getObjectDetails' };
  const cases = JSON.parse(fs.readFileSync('cases.json')).entries();
  const results = [];
  await Promise.all(Array.from({ length: 8 }, async () => {
    for (const [i, c] of cases) results[i] = await client[methods[typeof c.Fallback]](c.Flag, c.Fallback, c.Context);
  }));
  fs.writeFileSync('results.json', JSON.stringify(results));
}

main();
