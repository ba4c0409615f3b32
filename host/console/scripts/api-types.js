// Generates the TypeScript types of the RPCs in methods.txt from the .proto files, so that
// the type check fails when the API and the console disagree.
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import protobuf from "protobufjs";

const protoDir = "../../proto";
const root = new protobuf.Root();
root.resolvePath = (_, file) => `${protoDir}/${file}`;
const files = readdirSync(protoDir, { recursive: true }).filter((file) => file.endsWith(".proto"));
root.loadSync(files, { keepCase: true }).resolveAll();

const wellKnown = { Timestamp: "string", Duration: "string", Struct: "Record<string, unknown>" };
const declarations = new Map();

function scalar(name) {
  if (name === "bool") return "boolean";
  return /string|bytes|64/.test(name) ? "string" : "number";
}

function property(field) {
  const type = field.resolvedType ? declare(field.resolvedType) : scalar(field.type);
  if (field.map) return `${field.name}?: Record<string, ${type}>;`;
  return `${field.name}?: ${type}${field.repeated ? "[]" : ""};`;
}

function declare(type) {
  if (type.fullName.startsWith(".google.")) return wellKnown[type.name];
  const name = type.fullName.split(".").slice(3).join("");
  if (!declarations.has(type)) {
    declarations.set(type, "");
    const body = type.values
      ? Object.keys(type.values)
          .map((value) => `"${value}"`)
          .join(" | ")
      : `{ ${type.fieldsArray.map(property).join(" ")} }`;
    declarations.set(type, `export type ${name} = ${body};`);
  }
  return name;
}

const paths = {};
const signatures = [];
for (const path of readFileSync("../../host/ui/methods.txt", "utf8").trim().split(/\s+/)) {
  const [, service, name] = path.split("/");
  const method = root.lookupService(service).methods[name];
  const reply = declare(method.resolvedResponseType) + (method.responseStream ? "[]" : "");
  paths[name] = { path, stream: Boolean(method.responseStream) };
  signatures.push(`${name}: { request: ${declare(method.resolvedRequestType)}; reply: ${reply} };`);
}
writeFileSync(
  "src/api.gen.ts",
  [
    ...declarations.values(),
    `export type Methods = {\n${signatures.join("\n")}\n};`,
    `export const methods = ${JSON.stringify(paths)};`,
  ].join("\n"),
);
