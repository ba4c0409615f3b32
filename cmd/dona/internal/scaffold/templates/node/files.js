'use strict';
// Selects the files that a plugin contains besides its bundle. Paths are relative to the project.

const { spawnSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const zlib = require('node:zlib');

// What a package requires only to be compiled or debugged.
const BUILD_FILES = /\.(map|d\.[cm]?ts|c|cc|cpp|h|hpp|o|a)$|\/(obj\.target|\.deps)\//;

// walk returns the files below a directory, without those of the entries that skip accepts.
function walk(dir, skip) {
  return fs.readdirSync(dir).sort().flatMap((entry) => {
    const name = path.join(dir, entry);
    const info = skip(entry, name) ? undefined : fs.statSync(name, { throwIfNoEntry: false });
    if (info?.isDirectory()) return fs.lstatSync(name).isSymbolicLink() ? [] : walk(name, skip);
    return info?.isFile() ? [name] : [];
  });
}

exports.ofPackage = (dir) => walk(dir, (entry) => entry === 'node_modules').filter((name) => !BUILD_FILES.test(name));

// plainSource returns a file without its comments, and without the quotes of most keys.
function plainSource(name) {
  const source = fs.readFileSync(name, 'utf8');
  const loader = /\.[cm]?([jt]sx?)$/.exec(name)?.[1];
  return loader ? require('esbuild').transformSync(source, { loader, minifySyntax: true, charset: 'utf8' }).code : '';
}

// ignoredByGit returns no names outside a repository, or if it ignores the whole plugin.
function ignoredByGit(names) {
  const input = ['main.ts', ...names].join('\0');
  const listed = spawnSync('git', ['check-ignore', '-z', '--stdin'], { input, encoding: 'utf8' }).stdout ?? '';
  const ignored = listed.split('\0');
  return ignored.includes('main.ts') ? [] : ignored;
}

// withoutPrivate drops the files that belong to this machine, although the sources name them.
function withoutPrivate(names) {
  const ignored = ignoredByGit(names);
  function objection(name) {
    if (ignored.includes(name)) return 'git ignores';
    try {
      return /-----BEGIN [A-Z ]*PRIVATE KEY/.test(fs.readFileSync(name, 'latin1')) ? 'has a private key' : '';
    } catch {
      return 'is not readable';
    }
  }
  return names.filter((name) => {
    const reason = objection(name);
    if (reason) console.log(`not included: ${name}, which ${reason}`);
    return !reason;
  });
}

// namedData returns the project's files that a relative path in the sources names, or whose
// directory it names. Other files may be secrets, or change between builds.
exports.namedData = (sources, outputDir) => {
  const strings = sources.flatMap((name) => {
    const text = plainSource(name).replace(/\b(from|import|require\()\s*(['"]).*?\2/g, '');
    return [...text.matchAll(/(['"`])([^'"`\n]*)\1/g)].map((found) => found[2]);
  });
  // A string with a leading slash may be appended to __dirname.
  const isElsewhere = (string) => string.includes('://') || (string.startsWith('/') && !fs.existsSync(string.split('/')[1]));
  const words = new Set(strings.filter((string) => !isElsewhere(string)).flatMap((string) => string.split('/')));
  const skip = (entry, name) => entry.startsWith('.') || ['node_modules', 'dodona', outputDir].includes(name);
  return withoutPrivate(walk('.', skip).filter((name) => name.split('/').some((part) => words.has(part))));
};

// installed returns the directory from which a package is loaded for the one in dir, if any.
function installed(name, dir) {
  const candidate = path.join(dir, 'node_modules', name);
  if (fs.existsSync(path.join(candidate, 'package.json'))) return candidate;
  return dir === '.' ? undefined : installed(name, path.dirname(dir));
}

// dependencies returns the directories of the installed packages that the one in dir may load.
exports.dependencies = (dir) => {
  const file = path.join(dir, 'package.json');
  const manifest = fs.existsSync(file) ? JSON.parse(fs.readFileSync(file, 'utf8')) : {};
  const fields = ['dependencies', 'optionalDependencies', 'peerDependencies', 'peerDependenciesMeta'];
  const names = fields.flatMap((field) => Object.keys(manifest[field] ?? {}));
  const isForTypes = (name) => name.startsWith('@types/') || (name === 'typescript' && !manifest.dependencies?.typescript);
  return names.filter((name) => !isForTypes(name)).flatMap((name) => installed(name, dir) ?? []);
};

// pack returns the archive that unpack reads. The same files produce the same archive.
exports.pack = (names) => names.map((name) => {
  const mode = fs.statSync(name).mode & 0o100 ? 0o700 : 0o600;
  return [name, mode, zlib.deflateSync(fs.readFileSync(name)).toString('base64')];
});
