// A libcuda.so.1 without devices, with which the real cuDNN can plan.
//
// cuDNN loads the kernels that it compiles while it finalises a plan. Nothing runs them here, so
// loading only has to succeed.

enum { SUCCESS = 0, NO_DEVICE = 100 };

static int placeholder;

int cuInit(void) { return SUCCESS; }

int cuDriverGetVersion(int *version) {
  *version = 13000;
  return SUCCESS;
}

int cuDeviceGetCount(int *count) {
  *count = 0;
  return SUCCESS;
}

int cuLibraryLoadData(void **library) {
  *library = &placeholder;
  return SUCCESS;
}

int cuLibraryGetKernel(void **kernel) {
  *kernel = &placeholder;
  return SUCCESS;
}

// cuDNN offers no engines unless it finds these too.
#define WITHOUT_DEVICE(name) \
  int name(void) { return NO_DEVICE; }

WITHOUT_DEVICE(cuCtxGetCurrent)
WITHOUT_DEVICE(cuCtxGetLimit)
WITHOUT_DEVICE(cuCtxPopCurrent)
WITHOUT_DEVICE(cuCtxPushCurrent)
WITHOUT_DEVICE(cuDeviceGet)
WITHOUT_DEVICE(cuGetErrorName)
WITHOUT_DEVICE(cuGetErrorString)
WITHOUT_DEVICE(cuGetExportTable)
WITHOUT_DEVICE(cuKernelGetAttribute)
WITHOUT_DEVICE(cuKernelGetFunction)
WITHOUT_DEVICE(cuKernelSetAttribute)
WITHOUT_DEVICE(cuLaunchCooperativeKernel)
WITHOUT_DEVICE(cuLaunchKernel)
WITHOUT_DEVICE(cuLaunchKernelEx)
WITHOUT_DEVICE(cuLibraryLoadFromFile)
WITHOUT_DEVICE(cuLibraryUnload)
WITHOUT_DEVICE(cuLinkAddData)
WITHOUT_DEVICE(cuLinkComplete)
WITHOUT_DEVICE(cuLinkCreate)
WITHOUT_DEVICE(cuLinkDestroy)
WITHOUT_DEVICE(cuOccupancyMaxPotentialClusterSize)
WITHOUT_DEVICE(cuStreamGetCtx)
