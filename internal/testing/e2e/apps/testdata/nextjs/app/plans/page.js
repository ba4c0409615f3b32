import { notFound } from "next/navigation";
import Pricing from "../pricing/page";

export default function Plans() {
  return process.env.CHANGE === "moved-page" ? <Pricing /> : notFound();
}
