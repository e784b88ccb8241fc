// The lints for all JavaScript and TypeScript. Paths are relative to the root of the repository.

const js = require('@eslint/js');
const globals = require('globals');
const typescript = require('typescript-eslint');

module.exports = [
  js.configs.recommended,
  { rules: { eqeqeq: 'error', 'prefer-const': 'error' } },
  { files: ['src/**/*.js'], languageOptions: { globals: globals.browser } },
  { files: ['{tests,tools}/**/*.{js,cjs}'], languageOptions: { sourceType: 'commonjs', globals: globals.node } },
  { files: ['{tests,tools}/**/*.mjs'], languageOptions: { globals: globals.node } },
  ...typescript.configs.strict.map((config) => ({ ...config, files: ['**/*.ts'] })),
  // The type checker accepts a promise that nobody awaits.
  {
    files: ['tools/clients/typescript/src/*.ts'],
    languageOptions: { parserOptions: { projectService: true } },
    rules: { '@typescript-eslint/no-floating-promises': 'error', '@typescript-eslint/no-misused-promises': 'error' },
  },
  { ignores: ['**/dist/'] },
];
