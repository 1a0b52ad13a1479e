// Appends a line to the file $KERNEL_TRACE for each kernel, copy and fill on the GPU: its start and
// its end in Unix nanoseconds, and its name. NVIDIA's driver loads this library if
// CUDA_INJECTION64_PATH names it. $CUPTI_LIBRARY names CUPTI's, whose place and release vary.
//
// Source: NVIDIA, CUPTI, "CUPTI Activity API".

#include <cupti_activity.h>
#include <dlfcn.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

enum { BUFFER_BYTES = 64 << 10, FLUSH_PERIOD_MS = 200 };

#define CUPTI(function) ((__typeof__(function) *)dlsym(cupti, #function))

static void *cupti;
static FILE *trace;

static void write_line(uint64_t start, uint64_t end, const char *name) {
    fprintf(trace, "%" PRIu64 "\t%" PRIu64 "\t%s\n", start, end, name);
}

// Later versions of a record only add fields behind these.
static void write_record(const CUpti_Activity *record) {
    if (record->kind == CUPTI_ACTIVITY_KIND_CONCURRENT_KERNEL) {
        const CUpti_ActivityKernel9 *kernel = (const void *)record;
        write_line(kernel->start, kernel->end, kernel->name);
    } else if (record->kind == CUPTI_ACTIVITY_KIND_MEMSET) {
        const CUpti_ActivityMemset4 *fill = (const void *)record;
        write_line(fill->start, fill->end, "fill");
    } else if (record->kind == CUPTI_ACTIVITY_KIND_MEMCPY) {
        const CUpti_ActivityMemcpy5 *copy = (const void *)record;
        const char *name = "copy on the GPU";
        if (copy->copyKind == CUPTI_ACTIVITY_MEMCPY_KIND_HTOD) name = "copy to the GPU";
        if (copy->copyKind == CUPTI_ACTIVITY_MEMCPY_KIND_DTOH) name = "copy to the host";
        write_line(copy->start, copy->end, name);
    }
}

// Small buffers, since a periodic flush returns only those that are full.
static void CUPTIAPI on_request(uint8_t **buffer, size_t *bytes, size_t *records_max) {
    *buffer = malloc(BUFFER_BYTES);
    *bytes = BUFFER_BYTES;
    *records_max = 0;
}

static void CUPTIAPI on_complete(CUcontext context, uint32_t stream, uint8_t *buffer, size_t bytes,
                                 size_t used) {
    CUpti_Activity *record = NULL;
    __auto_type next_record = CUPTI(cuptiActivityGetNextRecord);
    while (next_record(buffer, used, &record) == CUPTI_SUCCESS) write_record(record);
    fflush(trace);
    free(buffer);
}

int InitializeInjection(void) {
    trace = fopen(getenv("KERNEL_TRACE"), "a");
    cupti = dlopen(getenv("CUPTI_LIBRARY"), RTLD_NOW);
    if (cupti == NULL) fprintf(stderr, "%s\n", dlerror());

    return trace != NULL && cupti != NULL
        && CUPTI(cuptiActivityRegisterCallbacks)(on_request, on_complete) == CUPTI_SUCCESS
        && CUPTI(cuptiActivityEnable)(CUPTI_ACTIVITY_KIND_CONCURRENT_KERNEL) == CUPTI_SUCCESS
        && CUPTI(cuptiActivityEnable)(CUPTI_ACTIVITY_KIND_MEMCPY) == CUPTI_SUCCESS
        && CUPTI(cuptiActivityEnable)(CUPTI_ACTIVITY_KIND_MEMSET) == CUPTI_SUCCESS
        && CUPTI(cuptiActivityFlushPeriod)(FLUSH_PERIOD_MS) == CUPTI_SUCCESS;
}
