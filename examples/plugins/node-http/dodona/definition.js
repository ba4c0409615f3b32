'use strict';
// The types that define a plugin, and its entry point. Import ./analysis or ./probe, and do not
// edit the files in this directory.

const fs = require('node:fs');

/** @typedef {Record<string, unknown>} Config */

/**
 * What a plugin reports about itself, and the configuration that it accepts.
 * @typedef {object} Plugin
 * @property {string} name
 * @property {string} version
 * @property {string} [summary]
 * @property {('verdict' | 'preflight' | 'replay')[]} [capabilities] For an analysis.
 * @property {number} [maxConcurrency] 64 by default.
 * @property {{properties?: object, [keyword: string]: unknown}} [configSchema] A JSON Schema.
 *   Fields that are not among its properties are rejected.
 * @property {(config: Config) => Record<string, string>} [validate] Returns a message for each
 *   invalid field, by the field's name.
 */

/**
 * @typedef {object} Call
 * @property {Config} config
 * @property {AbortSignal} signal Aborts when the call times out or is canceled. Pass it to
 *   everything that waits.
 * @property {number} timeout The milliseconds that are left, for a library that accepts no signal.
 */

/**
 * The one RPC of a kind of plugin.
 * @typedef {object} Method
 * @property {'analysis' | 'probe'} kind
 * @property {string} service
 * @property {string} name
 * @property {(request: any, call: Call) => Promise<{detail?: string}>} handle
 */

/** @type {(config: Config, signal: AbortSignal, deadline: number) => Call} */
exports.newCall = (config, signal, deadline) => ({
  config,
  signal,
  get timeout() { return Math.max(1, Math.ceil(deadline - Date.now())); },
});

/** @type {(code: number, message: string) => never} */
function fail(code, message) {
  fs.writeSync(2, `${message}\n`);
  process.exit(code);
}

/**
 * Runs the plugin until the host exits or stops it.
 * @type {(plugin: Plugin, method: Method) => void}
 */
exports.run = (plugin, method) => {
  const major = Number.parseInt(process.versions.node, 10);
  if (major < 26) fail(1, `this plugin requires Node.js 26 or later, but ${process.execPath} is ${process.version}`);
  const description = {
    name: plugin.name,
    version: plugin.version,
    kind: `KIND_${method.kind.toUpperCase()}`,
    summary: plugin.summary ?? '',
    capabilities: plugin.capabilities ?? [],
    maxConcurrency: plugin.maxConcurrency ?? 64,
    configSchema: plugin.configSchema ? JSON.stringify(plugin.configSchema) : '',
  };
  if (process.argv.includes('--describe')) {
    process.stdout.write(`${JSON.stringify(description)}\n`, () => process.exit(0));
    return;
  }
  const { env } = process;
  if (env.DONA_PLUGIN !== 'dona-plugin-v1') {
    fail(2, 'This is a Dodona plugin. It is started by the host. Run it with --describe for details.');
  }
  if (!(env.PLUGIN_PROTOCOL_VERSIONS || '1').split(',').includes('1')) {
    fail(1, `the host supports plugin protocol ${env.PLUGIN_PROTOCOL_VERSIONS} but this plugin uses 1: upgrade this plugin`);
  }
  // gRPC loads slowly, and --describe has only 2 s.
  require('./server').listen(plugin, method, description);
};
