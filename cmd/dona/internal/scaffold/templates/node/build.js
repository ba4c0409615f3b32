'use strict';
// Checks the types of main.ts, and bundles it with its libraries and the protocol's definitions
// into one executable file. Do not edit. Run it with: npm run build

const { spawnSync } = require('node:child_process');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { bundle } = require('./bundle');
const files = require('./files');
const { locate, unpack } = require('./unpack');

const PROTO_DIR = 'dodona/proto';
const MAX_CLUSTER_SIZE = 256 << 20;
const [kind, output] = process.argv.slice(2);
const protos = ['plugin/v1/lifecycle.proto', `plugin/v1/${kind}.proto`];

function run(program, ...args) {
  const { error, status } = spawnSync(path.join('node_modules/.bin', program), args, { stdio: 'inherit' });
  if (error) console.error(`cannot run ${program} (${error.code}); run npm install first`);
  if (status !== 0) process.exit(1);
}

// definitions returns the protocol in the form that proto-loader reads without files.
function definitions() {
  const protobuf = require(require.resolve('protobufjs', { paths: [require.resolve('@grpc/proto-loader')] }));
  const root = new protobuf.Root();
  root.resolvePath = (_, file) => (file.startsWith('google/protobuf/') ? file : path.join(PROTO_DIR, file));
  return JSON.stringify(root.loadSync(protos).toJSON());
}

// write replaces the output, which a host may be reading, in one step.
function write(text) {
  const partial = path.join(path.dirname(output), `.${path.basename(output)}`);
  fs.mkdirSync(path.dirname(output), { recursive: true });
  fs.writeFileSync(partial, `#!/usr/bin/env node\n${text}`);
  fs.chmodSync(partial, 0o755);
  fs.renameSync(partial, output);
}

// describe starts the built file as a host does, and returns its description if it has one.
function describe() {
  const home = fs.mkdtempSync(path.join(os.tmpdir(), 'dona-build-'));
  const env = { PATH: process.env.PATH, HOME: home, TMPDIR: home };
  const copy = path.join(home, path.basename(output)); // which cannot reach the project's node_modules
  fs.copyFileSync(output, copy);
  const result = spawnSync(process.execPath, [copy, '--describe'], { cwd: home, env, encoding: 'utf8', timeout: 60000 });
  fs.rmSync(home, { recursive: true, force: true });
  // A library may print too, and something else each time.
  if (result.status === 0) return /^\{"name":.*"kind":"KIND_.*\n/m.exec(result.stdout)?.[0] ?? '';
  console.error(`warning: ${output} does not start on this machine:\n${result.stderr || result.error}`);
  return '';
}

async function build() {
  const { code, packages, sources, located } = await bundle({ 'process.env.BUNDLED_PROTOCOL': JSON.stringify(definitions()) });
  const data = files.namedData(sources, path.dirname(output));
  const names = [...data, ...packages.flatMap(files.ofPackage)];
  if (names.length === 0 && located.length === 0) {
    write(code);
    describe();
    return;
  }
  const archive = JSON.stringify(files.pack(names));
  const bundleName = JSON.stringify(`${path.basename(output)}.cjs`);
  const program = (description) => [
    'function bundle() {',
    "'use strict';",
    `const __dodonaLocate = ${locate};`,
    ...located.map(({ variable, file }) => `const ${variable} = __dodonaLocate(${JSON.stringify(file)});`),
    code,
    '}',
    `(${unpack})(${JSON.stringify(description)}, archive, bundle, ${bundleName});`,
    `function archive() { return ${archive}; }\n`,
  ].join('\n');
  write(program(''));
  write(program(describe()));
  if (data.length > 0) console.log(`data files: ${data.join(', ')}`);
  if (packages.length > 0) {
    const direct = files.dependencies('.').filter((dir) => packages.includes(dir));
    const shown = (direct.length > 0 ? direct : packages).map((dir) => dir.split('node_modules/').pop());
    console.log(`libraries with their files: ${shown.join(', ')}`);
  }
  if (names.some((name) => name.endsWith('.node'))) {
    console.log(`native code: the hosts require ${process.platform}-${process.arch} and Node.js ${parseInt(process.versions.node)}`);
  }
  if (fs.statSync(output).size > MAX_CLUSTER_SIZE) console.error('warning: a cluster plugin can have at most 256 MiB');
}

fs.rmSync('dodona/generated', { recursive: true, force: true });
run('proto-loader-gen-types', '--longs=Number', '--enums=String', '--defaults', '--oneofs', '--grpcLib=@grpc/grpc-js',
  `--includeDirs=${PROTO_DIR}`, '--outDir=dodona/generated', '--includeComments', '--', ...protos);
run('tsc');
build().then(() => console.log(`built ${output}`), (error) => {
  console.error(error.errors ? error.message : error);
  process.exit(1);
});
