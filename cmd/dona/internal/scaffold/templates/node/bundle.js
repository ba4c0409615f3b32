'use strict';
// Bundles main.ts. A package that requires its files at run time stays out of the bundle, with
// its dependencies, and is loaded from the copy that the plugin unpacks.

const crypto = require('node:crypto');
const fs = require('node:fs');
const { createRequire } = require('node:module');
const path = require('node:path');
const files = require('./files');

const USES_LOCATION = /\b__dirname\b|\b__filename\b|\bimport\.meta\.(url|dirname|filename)\b/;
const LOADS_AT_RUN_TIME = /\brequire\.resolve\(|\bcreateRequire\b|(?<![\w.$])require\((?!\s*(['"])[^'"]*\1\s*\))/;

const relative = (file) => path.relative('.', file);
const packageOf = (file) => /^(?=node_modules\/)(.*\/)?node_modules\/(@[^/]+\/)?[^/]+/.exec(file)?.[0];

// isESModule reports whether require cannot load a file in every supported Node.js.
function isESModule(file) {
  if (!file.endsWith('.js')) return file.endsWith('.mjs');
  let dir = path.dirname(file);
  while (!fs.existsSync(path.join(dir, 'package.json'))) dir = path.dirname(dir);
  return JSON.parse(fs.readFileSync(path.join(dir, 'package.json'), 'utf8')).type === 'module';
}

// fromFiles is the esbuild plugin for the unpacked packages. Their ES modules and the project's
// sources are still bundled, and are added to located if they use their own location.
function fromFiles(packages, located) {
  function resolve({ path: name, resolveDir }) {
    let file;
    try {
      file = relative(createRequire(path.join(resolveDir, 'main.js')).resolve(name));
    } catch {
      return undefined; // esbuild finds more, and reports what is missing
    }
    const isExternal = packages.has(packageOf(file)) && !isESModule(file);
    return isExternal ? { path: `./${file}`, external: true } : undefined;
  }

  async function load({ path: absolute }) {
    const file = relative(absolute);
    const isUnpacked = packages.has(packageOf(file)) || !/^(node_modules|dodona|\.\.)\//.test(file);
    const source = isUnpacked ? fs.readFileSync(file, 'utf8') : '';
    if (!USES_LOCATION.test(source)) return undefined;
    const variable = `__dodona${crypto.createHash('sha256').update(file).digest('hex').slice(0, 12)}`;
    located.push({ variable, file });
    const define = { __dirname: `${variable}.dirname`, __filename: `${variable}.filename`, 'import.meta': variable };
    const { code } = await require('esbuild').transform(source, { define, loader: file.endsWith('ts') ? 'ts' : 'js', sourcefile: file });
    return { contents: code };
  }

  return {
    name: 'files',
    setup(build) {
      if (packages.size > 0) build.onResolve({ filter: /./ }, resolve);
      build.onLoad({ filter: /\.[cm]?[jt]s$/ }, load);
    },
  };
}

// importedFiles returns the bundled files, except those that only the protocol imports.
function importedFiles({ inputs }) {
  const found = new Set(['main.ts']);
  for (const file of found) {
    const imports = inputs[file].imports.map((entry) => entry.path);
    imports.filter((name) => inputs[name] && !name.startsWith('dodona/')).forEach((name) => found.add(name));
  }
  return [...found].filter((file) => fs.existsSync(file));
}

// requiringFiles returns the packages of those files that cannot work in a bundle.
function requiringFiles(imported) {
  const inPackages = imported.filter(packageOf);
  const readers = inPackages.filter((file) => {
    const source = fs.readFileSync(file, 'utf8');
    return USES_LOCATION.test(source) || LOADS_AT_RUN_TIME.test(source);
  });
  const isNative = (dir) => files.ofPackage(dir).some((name) => name.endsWith('.node'));
  return [...readers.map(packageOf), ...[...new Set(inPackages.map(packageOf))].filter(isNative)];
}

// neverImported returns the project's dependencies that only another package can load, by name.
function neverImported({ inputs }) {
  const bundled = new Set(Object.keys(inputs).map(packageOf));
  return files.dependencies('.').filter((dir) => !bundled.has(dir));
}

// bundle returns the code, the directories of the packages to unpack, the project's source
// files, and the variables that the code expects for locations.
exports.bundle = async (define) => {
  const esbuild = require('esbuild');
  const packages = new Set();
  for (;;) {
    const located = [];
    const result = await esbuild.build({
      entryPoints: ['main.ts'],
      bundle: true,
      platform: 'node',
      target: 'node26',
      define,
      write: false,
      metafile: true,
      logLevel: 'silent',
      supported: { 'dynamic-import': packages.size === 0 }, // import() would not search the unpacked files
      plugins: [fromFiles(packages, located)],
    }).catch((error) => {
      if (!error.errors) throw error;
      return error;
    });

    const known = packages.size;
    const imported = result.metafile ? importedFiles(result.metafile) : [];
    const failed = result.errors.flatMap(({ location }) => packageOf(location?.file ?? '') ?? []);
    [...failed, ...requiringFiles(imported)].forEach((dir) => packages.add(dir));
    if (result.metafile && packages.size > 0) neverImported(result.metafile).forEach((dir) => packages.add(dir));
    for (const dir of packages) files.dependencies(dir).forEach((dependency) => packages.add(dependency));
    if (packages.size > known) continue;

    if (!result.metafile) throw result;
    esbuild.formatMessagesSync(result.warnings, { kind: 'warning' }).forEach((text) => console.error(text));
    return {
      code: result.outputFiles[0].text.replace(/^#!.*\n/, ''),
      packages: [...packages].sort(),
      sources: imported.filter((file) => !file.includes('node_modules/') && !file.endsWith('.json')),
      located: located.sort((a, b) => (a.file < b.file ? -1 : 1)),
    };
  }
};
