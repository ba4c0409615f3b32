'use strict';
// Reads lines of "CLIENT ADDRESS SECONDS", and prints checkError's reply to each client's error.

const fs = require('node:fs');
const grpc = require('@grpc/grpc-js');
const axios = require('axios');
const Redis = require('ioredis');
const mysql = require('mysql2/promise');
const pg = require('pg');
const { checkError } = require('./dodona/probe');

const url = (scheme, address) => `${scheme}://postgres:hunter2@${address}`;
const redis = (address, options) => new Redis(`redis://:hunter2@${address}`, options).on('error', () => {});

async function query(sql) {
  const client = new pg.Client(process.env.DATABASE_URL);
  await client.connect();
  await client.query(sql).finally(() => client.end());
}

async function withoutDescriptors(action) {
  const open = [];
  try {
    for (;;) open.push(fs.openSync('/dev/null'));
  } catch {
    await action();
  } finally {
    open.forEach((descriptor) => fs.closeSync(descriptor));
  }
}

const clients = {
  fetch: (address, timeout) => fetch(`http://${address}`, { signal: AbortSignal.timeout(timeout) }),
  axios: (address, timeout) => axios.get(url('http', address), { timeout }),
  got: async (address, request) => (await import('got')).default(url('http', address), { timeout: { request }, retry: { limit: 0 } }),
  ioredis: (address, commandTimeout) => redis(address, { commandTimeout, maxRetriesPerRequest: 0 }).ping(),
  pg: (address, connectionTimeoutMillis) => new pg.Client({ connectionString: url('postgres', address), connectionTimeoutMillis }).connect(),
  'pg-pool': (address, connectionTimeoutMillis) => new pg.Pool({ connectionString: url('postgres', address), connectionTimeoutMillis }).query('select 1'),
  mysql2: (address, connectTimeout) => mysql.createConnection({ uri: url('mysql', address), connectTimeout }),
  grpc: (address, timeout) => new Promise((_, reject) => {
    const client = new grpc.Client(address, grpc.credentials.createInsecure());
    client.makeUnaryRequest('/a/b', Buffer.from, Buffer.from, '', { deadline: Date.now() + timeout }, reject);
  }),
  'slow-sql': () => query('set statement_timeout = 10; select pg_sleep(60)'),
  wrapped: (address, timeout) => clients.fetch(address, timeout).catch((cause) => {
    throw new Error('no answer', { cause: new AggregateError([cause]) });
  }),
  'bad-sql': () => query("select 'ECONNREFUSED'::int"),
  'bad-url': (address) => fetch(url('http', address)),
  bug: (address, timeout) => clients.fetch(address, timeout).catch((error) => error.response.timeout),
  cycle: () => {
    const first = new Error('first');
    first.cause = new Error('second', { cause: first });
    throw first;
  },
  'not-an-error': () => Promise.reject(null),
  'local-axios': (address, timeout) => withoutDescriptors(() => clients.axios(address, timeout)),
  'local-pg': (address, timeout) => withoutDescriptors(() => clients.pg(address, timeout)),
};

async function main() {
  for (const line of fs.readFileSync(0, 'utf8').trim().split('\n')) {
    const [name, address, seconds] = line.split(' ');
    const client = clients[name].bind(null);
    try {
      await client(address, seconds * 1000);
      console.log('no error');
    } catch (error) {
      console.log(JSON.stringify(checkError(error, { signal: new AbortController().signal })));
    }
  }
  process.exit(0);
}
main();
