// Runs quorate in Pyodide. The first message names the files; each later one goes to bridge.py.
// It posts { progress, share }, { reply } or { failure }.

const report = (progress, share) => postMessage({ progress, share });

/** Count what Pyodide downloads, and name the type of WebAssembly, which not every server knows. */
function watchDownloads(bytes) {
  const plainFetch = fetch;
  let loaded = 0;
  const counter = () => new TransformStream({
    transform(chunk, stream) {
      loaded += chunk.length;
      if (loaded < bytes) report(`Loading Python: ${(loaded / 1e6).toFixed(0)} of ${(bytes / 1e6).toFixed(0)} MB`, loaded / bytes);
      else report("Starting Python");
      stream.enqueue(chunk);
    },
  });
  self.fetch = async (url, options) => {
    const response = await plainFetch(url, options).catch(error => ({ status: error.message }));
    if (!response.ok) {
      postMessage({ failure: `${url} cannot be loaded (${response.status})` });
      return new Promise(() => {});  // Pyodide would only log the error, and wait for ever
    }
    const type = String(url).endsWith(".wasm") ? "application/wasm" : "application/octet-stream";
    return new Response(response.body.pipeThrough(counter()), { headers: { "content-type": type } });
  };
}

async function load({ pyodide: folder, sources, bytes }) {
  watchDownloads(bytes);
  const indexURL = new URL(`${folder}/`, location).href;
  const archive = fetch(sources).then(response => response.arrayBuffer());
  const [{ loadPyodide }, { default: createPyodideModule }] = await Promise.all(
    ["pyodide.js", "pyodide.asm.js"].map(name => import(indexURL + name)));
  const pyodide = await loadPyodide({ indexURL, packageBaseUrl: indexURL, createPyodideModule });
  pyodide.unpackArchive(await archive, "zip");
  report("Starting quorate");
  return pyodide.pyimport("bridge").Bridge(
    (done, all) => report(`Replaying command ${done + 1} of ${all}`, done / all));
}

let loading;
onmessage = async ({ data }) => {
  try {
    if (!loading) await (loading = load(data));
    else postMessage({ reply: JSON.parse((await loading).answer(JSON.stringify(data))) });
  } catch (error) {
    postMessage({ failure: String(error.message ?? error).trim().split("\n").at(-1) });
  }
};
