// Usage: server.mjs yoga|apollo [BROKEN_FIELD]
// A server with twelve queries and a cache of persisted ones. It rejects each ID above 80.
import { createServer } from "node:http";
import { GraphQLError } from "graphql";

const [kind, broken] = process.argv.slice(2);
const fields = [..."abcdefghijkl"].map((letter) => "list" + letter.toUpperCase());
const typeDefs = `type Query { ${fields.map((field) => `${field}(id: Int!): String`).join(" ")} }`;
const resolver = (field) => (_, { id }) => {
  if (field === broken || id > 80) throw new GraphQLError("no such record");
  return "tea";
};
const resolvers = { Query: Object.fromEntries(fields.map((field) => [field, resolver(field)])) };

if (kind === "yoga") {
  const { createSchema, createYoga } = await import("graphql-yoga");
  const { useAPQ } = await import("@graphql-yoga/plugin-apq");
  const yoga = createYoga({ schema: createSchema({ typeDefs, resolvers }), plugins: [useAPQ()], logging: false });
  createServer(yoga).listen(process.env.PORT, "127.0.0.1");
} else {
  const { ApolloServer } = await import("@apollo/server");
  const { startStandaloneServer } = await import("@apollo/server/standalone");
  const server = new ApolloServer({ typeDefs, resolvers, csrfPrevention: false, includeStacktraceInErrorResponses: false });
  await startStandaloneServer(server, { listen: { port: process.env.PORT, host: "127.0.0.1" } });
}
