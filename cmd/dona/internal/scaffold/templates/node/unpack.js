'use strict';
// The startup code of a plugin that contains files. The build copies these functions' text into it.

// unpack writes the files into TMPDIR, which the host removes, and runs the bundle among them,
// because some libraries load packages from the location of their caller or of the main module.
exports.unpack = function unpack(description, archive, bundle, bundleName) {
  const fs = require('node:fs');
  const path = require('node:path');
  // Unpacking and loading can be slow, and --describe has only 2 s.
  if (description && process.argv.includes('--describe')) {
    fs.writeFileSync(1, description);
    process.exit(0);
  }
  const root = fs.mkdtempSync(path.resolve(require('node:os').tmpdir(), 'plugin-'));
  process.on('exit', () => fs.rmSync(root, { recursive: true, force: true }));
  for (const [name, mode, content] of archive()) {
    const file = path.join(root, name);
    fs.mkdirSync(path.dirname(file), { recursive: true });
    fs.writeFileSync(file, require('node:zlib').inflateSync(Buffer.from(content, 'base64')), { mode });
  }
  process.chdir(root);
  const main = path.join(root, bundleName);
  fs.writeFileSync(main, `\n(${bundle})();\n`); // on the same lines as in the built file
  require('node:module').runMain(main);
};

// locate gives the bundle the location of an unpacked file, in the form of import.meta.
exports.locate = function locate(name) {
  const path = require('node:path');
  const filename = path.join(__dirname, name);
  return { filename, dirname: path.dirname(filename), url: require('node:url').pathToFileURL(filename).href };
};
