/* Linker script for the packaged programs (scripts/package). It adds to the linker's default script.

   After a panic, the programs print where it occurred and exit immediately. They never unwind the stack, so this script
   removes the unwind tables, and the code that reads these tables. */
_Unwind_Backtrace = abort;
_Unwind_GetDataRelBase = abort;
_Unwind_GetIP = abort;
_Unwind_GetIPInfo = abort;
_Unwind_GetLanguageSpecificData = abort;
_Unwind_GetRegionStart = abort;
_Unwind_GetTextRelBase = abort;
_Unwind_Resume = abort;
_Unwind_SetGR = abort;
_Unwind_SetIP = abort;

/* The kernel loads a program into memory in blocks of 64 KiB: a single small function that runs makes its whole block
   resident. To save memory, this script places functions that an agent rarely or never runs behind all others.

   The patterns match symbol names of the compiler, which contain the length of each part of a path before the part. A
   function belongs to the first section with a matching pattern. Each pattern has its own section, so that
   scripts/package can check that every pattern matches a function. */
SECTIONS {
    /DISCARD/ : { *(.eh_frame) *(.gcc_except_table .gcc_except_table.*) }

    /* All parts of the program run these functions. If several functions are identical, the compiler keeps only one of
       them, and its name may contain a type from any of the modules below. */
    .text.vectors : { *(.text.*7raw_vec*) }

    /* Removing entries from large maps, sorting long lists, and debug output. */
    .text.balancing : { *(.text.*16BalancingContext*) }
    .text.sorting : { *(.text.*4sort6stable*) }
    .text.debugging : { *(.text.*5Debug*) }

    /* Libraries for optional features. The digit begins the next part of the path. Without it, a pattern would also
       match functions of the standard library that are named after the first library that uses them. */
    .text.aes : { *(.text.*3aes*) }
    .text.dns : { *(.text.*10simple_dns[0-9]*) }
    .text.json : { *(.text.*10serde_json[0-9]*) }
    .text.regex : { *(.text.*10regex_lite[0-9]*) }

    /* Client commands. */
    .text.client : { *(.text.*3rpc6client*) }
    .text.top : { *(.text.*3cli3top*) }
    .text.members : { *(.text.*3cli7members*) }
} INSERT AFTER .text;
