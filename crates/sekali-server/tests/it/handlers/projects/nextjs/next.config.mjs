// `node_modules` is a link that leaves the folder. scripts/lint.sh checks the types.
export default { turbopack: { root: "/" }, typescript: { ignoreBuildErrors: true } };
