'use strict';
// Checks the types of main.ts, and bundles it with its libraries and the protocol's definitions
// into one executable file. Do not edit. Run it with: npm run build

const { spawnSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');

const PROTO_DIR = 'dodona/proto';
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

fs.rmSync('dodona/generated', { recursive: true, force: true });
run('proto-loader-gen-types', '--longs=Number', '--enums=String', '--defaults', '--oneofs', '--grpcLib=@grpc/grpc-js',
  `--includeDirs=${PROTO_DIR}`, '--outDir=dodona/generated', '--includeComments', '--', ...protos);
run('tsc');
try {
  require('esbuild').buildSync({
    entryPoints: ['main.ts'],
    outfile: output,
    bundle: true,
    platform: 'node',
    target: 'node18',
    banner: { js: '#!/usr/bin/env node' },
    define: { 'process.env.BUNDLED_PROTOCOL': JSON.stringify(definitions()) },
  });
} catch (error) {
  if (!error.errors) throw error;
  process.exit(1); // esbuild has printed the errors
}
fs.chmodSync(output, 0o755);
console.log(`built ${output}`);
