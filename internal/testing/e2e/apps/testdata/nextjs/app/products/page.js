import { setTimeout } from "node:timers/promises";

export default async function Products() {
  const products = await setTimeout(20, ["Rye", "Spelt", "Wheat"]);
  if (process.env.CHANGE === "component-throws") throw new Error("no such column: price");
  return <main>{products.join(", ")}</main>;
}
