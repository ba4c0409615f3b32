import type { AnalysisResult } from "./api.gen";
import { decimal, millis, num, percent } from "./format";

const builtIn = new Map([
  ["built-in gate", { name: "error rate", format: percent }],
  ["built-in latency", { name: "latency", format: millis }],
  ["built-in latency ratio", { name: "latency ratio", format: millis }],
]);

export const checkName = ({ name = "" }: AnalysisResult) => builtIn.get(name)?.name ?? name.replace(/^built-in /, "");
export const checkValue = ({ name = "", value }: AnalysisResult) => (builtIn.get(name)?.format ?? decimal)(num(value));
