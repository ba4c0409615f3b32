// Usage: client.mjs URL urql|apollo GET|POST persisted|full HIGHEST_ID
// Sends about four queries a second, for 40 visitors behind a load balancer.
import { createHash } from "node:crypto";
import { setTimeout } from "node:timers/promises";
import { parse } from "graphql";

const [url, kind, method, form, highestID] = process.argv.slice(2);
const get = method === "GET";
const persisted = form === "persisted";
let seed = 1;
const random = (n) => (seed = (seed * 48271) % 2147483647) % n;

function visitorFetch(number) {
  const cookies = new Map();
  return async (target, options) => {
    const headers = { ...options.headers, "x-forwarded-for": `192.0.2.${number + 1}` };
    if (cookies.size > 0) headers.cookie = [...cookies.values()].join("; ");
    const response = await fetch(target, { ...options, headers });
    for (const cookie of response.headers.getSetCookie()) cookies.set(cookie.split("=")[0], cookie.split(";")[0]);
    return response;
  };
}

async function urql(fetch) {
  const { Client, fetchExchange } = await import("@urql/core");
  const { persistedExchange } = await import("@urql/exchange-persisted");
  const exchanges = persisted ? [persistedExchange({ preferGetForPersistedQueries: get }), fetchExchange] : [fetchExchange];
  const client = new Client({ url, fetch, exchanges, preferGetMethod: get });
  return (query, variables) => client.query(query, variables).toPromise();
}

async function apollo(fetch) {
  const { ApolloClient, HttpLink, InMemoryCache } = await import("@apollo/client");
  const { PersistedQueryLink } = await import("@apollo/client/link/persisted-queries");
  const sha256 = (text) => createHash("sha256").update(text).digest("hex");
  const http = new HttpLink({ uri: url, fetch, useGETForQueries: get && !persisted });
  const link = persisted ? new PersistedQueryLink({ sha256, useGETForHashedQueries: get }).concat(http) : http;
  const client = new ApolloClient({ link, cache: new InMemoryCache() });
  return (query, variables) => client.query({ query, variables, fetchPolicy: "no-cache" }).catch((error) => ({ error }));
}

const visitors = await Promise.all(Array.from({ length: 40 }, (_, number) => ({ urql, apollo })[kind](visitorFetch(number))));
for (let served = 0; ; await setTimeout(250)) {
  const letter = "ABCDEFGHIJKL"[random(12)];
  const query = parse(`query List${letter}($id: Int!) { list${letter}(id: $id) }`);
  const { error } = await visitors[random(40)](query, { id: 1 + random(Number(highestID)) });
  if (error) console.log("error:", error.message);
  else if (++served === 30) console.log("warm");
}
