export default {
  // `node_modules` is a link that leaves the folder.
  turbopack: { root: "/" },
  // scripts/lint.sh checks the types.
  typescript: { ignoreBuildErrors: true },
  // These take a third of the build's time.
  experimental: { turbopackMinify: false, turbopackSourceMaps: false, turbopackFileSystemCacheForBuild: false },
};
