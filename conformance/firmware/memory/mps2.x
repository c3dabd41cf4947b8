/* An MPS2 with a Cortex-M3, whose 16 MB of RAM hold a whole cluster for `./heap.py`. */
MEMORY
{
  FLASH : ORIGIN = 0x00000000, LENGTH = 4M
  STACK : ORIGIN = 0x20000000, LENGTH = 64K
  RAM   : ORIGIN = 0x21000000, LENGTH = 16M
}
_stack_start = ORIGIN(STACK) + LENGTH(STACK);
_stack_end = ORIGIN(STACK);
