// A GraphQL server. With the argument "denied", the query for orders fails.
import { createServer } from "node:http";
import { GraphQLError } from "graphql";
import { createSchema, createYoga } from "graphql-yoga";

const schema = createSchema({
  typeDefs: "type Query { orders: [String], order(id: Int!): String }",
  resolvers: {
    Query: {
      orders() {
        if (process.argv[2] === "denied") throw new GraphQLError("permission denied for table orders");
        return ["tea", "cups"];
      },
      order(_, { id }) {
        throw new GraphQLError(`no order ${id}`);
      },
    },
  },
});
createServer(createYoga({ schema, logging: false })).listen(process.env.PORT, "127.0.0.1");
