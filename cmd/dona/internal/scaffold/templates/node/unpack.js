'use strict';
// The start of a plugin that contains files. The build copies this function's text into it.

// unpack writes the files into TMPDIR, which the host removes, and enters their directory. It
// returns a function that gives the location of a file there, in the form of import.meta.
exports.unpack = function unpack(description, archive) {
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
  return (name) => {
    const filename = path.join(root, name);
    return { filename, dirname: path.dirname(filename), url: require('node:url').pathToFileURL(filename).href };
  };
};
