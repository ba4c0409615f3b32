'use strict';
// Loads the protocol's definitions.

const fs = require('node:fs');
const path = require('node:path');

// The types that a plugin's build generates must use the same options.
const OPTIONS = { longs: Number, enums: String, defaults: true, oneofs: true };

/**
 * Returns the services of a kind of plugin by their full names. A build replaces
 * process.env.BUNDLED_PROTOCOL with the definitions. Without a build, the .proto files are next
 * to the plugin's script, or in the repository.
 * @type {(kind: string) => Record<string, any>}
 */
exports.load = (kind) => {
  const loader = require('@grpc/proto-loader'); // not required for --describe
  const bundled = process.env.BUNDLED_PROTOCOL;
  if (bundled) return loader.fromJSON(JSON.parse(bundled), OPTIONS);
  const dir = ['../proto', '../../../../proto'].map((name) => path.join(__dirname, name)).find((name) => fs.existsSync(name));
  if (!dir) {
    fs.writeSync(2, 'no .proto files: copy the directory proto beside this script, and install it again\n');
    process.exit(1);
  }
  return loader.loadSync(['plugin/v1/lifecycle.proto', `plugin/v1/${kind}.proto`], { ...OPTIONS, includeDirs: [dir] });
};

/**
 * Converts a google.protobuf.Duration. An absent one is 0.
 * @type {(duration: {seconds: number, nanos: number} | null) => number}
 */
exports.milliseconds = (duration) => (duration ? duration.seconds * 1000 + duration.nanos / 1e6 : 0);
